"""Firing the schedules of sockets."""
