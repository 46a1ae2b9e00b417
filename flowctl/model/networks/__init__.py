"""What users declare: networks, processors, sockets, plugs, and their sources and limits."""
