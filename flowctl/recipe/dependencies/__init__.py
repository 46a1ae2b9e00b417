"""Which tool installs the packages of a project, and what plans and import paths need to know of them. Pure."""
