"""The editors of networks and processors, and trial runs of drafts."""
