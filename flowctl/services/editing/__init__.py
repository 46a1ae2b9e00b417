"""Interactive changes of networks: editors, drafts, copies and the library."""
