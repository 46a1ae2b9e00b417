"""The tool that installs a project's packages, and what plans and import paths need. Pure."""
