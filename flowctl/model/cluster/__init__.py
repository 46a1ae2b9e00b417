"""What operates a network: hosts, daemons, accounts, alerts and the change log."""
