"""The name under which tasks find the folder for their own files."""

FILES_VARIABLE = "FLOWCTL_FILES"
"""The folder of the network on this host; it outlasts versions and renames, and is never pruned."""
IN_HOME = ".local/share/flowctl/files"
"""Where a user that `run_as` names has these folders."""
IN_DATA = "files"
"""Where an agent has these folders, in its data folder."""
