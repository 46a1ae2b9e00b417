"""Queues and the messages that no worker handles: declaration, outbox, expiry and requests."""
