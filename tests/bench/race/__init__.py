"""flowctl and its peers side by side: one RabbitMQ, one Postgres, one run, the same functions.

- `work.py` holds the functions that every system runs
- `on_*.py` are programs for the peers, each in an environment of its own (`peers.py` makes them)
- `marks.py` reads what the functions noted; from that, and not from what a system says of itself,
  come all rates
- `heavy_*.py` are the application of the part `heavy`
- `ordinary_*.py` are the tasks and the senders of the part `ordinary`
- `app.py` drives flowctl as an `App`, `flow.py` as a recipe, and `peers.py` the others
- `steady.py` puts a system under steady load
- `headline.py` measures the table of the README, and `course.py` all other comparisons
"""
