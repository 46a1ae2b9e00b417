"""What commands share: options, session, input, output and exit codes."""
