"""The embedded broker: durable queues in a SQLite file, for the processes of one machine.

`broker` implements the interface. `file` opens the database; `rows` and `queues` contain its
operations. `writer` groups writes into transactions, in turn with other processes
(`base.system.write_lock`); `reader` reads. `sessions` detects dead consumers; `consumers` and
`delivery_thread` deliver messages. `file` encodes messages; `replies` sends replies directly
between processes.
"""
