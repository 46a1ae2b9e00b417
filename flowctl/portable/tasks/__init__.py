"""What tasks are composed into: chains, maps and parallel branches."""
