"""The name under which tasks find the folder for their own files."""

FILES_VARIABLE = "FLOWCTL_FILES"
"""The folder of the network on this host; it outlasts versions and renames, and is never pruned."""
IN_HOME = ".local/share/flowctl/files"
"""Where releases up to 0.9.0 put these folders for a named user; one that exists stays in use."""
IN_DATA = "files"
"""Where an agent has these folders, in its data folder."""
