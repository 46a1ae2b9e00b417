"""System calls and files, for all other folders."""
