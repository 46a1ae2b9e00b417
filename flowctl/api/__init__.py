"""The HTTP API, `flowctl serve`: call sockets, read status and records, follow events.

`server` runs it, `application` has the routes, `access` checks tokens and limits, `calls`,
`reading` and `streams` answer requests, `problems` describes errors, `openapi` (with
`fixed_operations`) describes the API.
"""
