"""The graph of a network on the screen, with or without a draft."""
