"""Backups of the database together with the messages in queues, and the recovery from them."""
