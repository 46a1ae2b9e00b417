"""Releases of new versions: what is tried before, judged during, and repeated after them."""
