"""Text for people: formats of numbers and times, decoding of files, and terminal output."""
