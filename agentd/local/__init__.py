"""Runs a whole flow in one process and thread, without daemons, for tests and debugging.

It uses the admission and the commit of `agentd/worker`, the timers, schedules and timeouts of
`schedulerd`, and the state database, all on one simulated clock. Only the transport differs: queues
are in memory, and functions run in this process.
"""
