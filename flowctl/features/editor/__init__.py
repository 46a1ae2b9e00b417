"""Interactive changes of networks: drafts on the graph, forms, copies and the library."""
