"""Fetching the code of processors, and the tools that build it."""
