"""Reading and changing networks: plan, apply, rename, restore and undo."""
