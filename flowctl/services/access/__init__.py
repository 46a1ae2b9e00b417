"""Who may connect, and how: accounts, tokens, contexts and secrets."""
