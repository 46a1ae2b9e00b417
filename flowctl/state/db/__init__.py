"""Tables, transactions and SQL that are the same for both databases."""
