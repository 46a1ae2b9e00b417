"""The values that all packages share: networks, calls and the cluster. Pure."""
