"""Configuration of a process: settings, contexts, folders, server addresses and credentials."""
