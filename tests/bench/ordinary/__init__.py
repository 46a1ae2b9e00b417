"""The part `ordinary`: calls that take time, in an app with many tasks.

- `scenarios.py` sends each load, and returns its figures
- `systems.py` starts flowctl, Celery or Dramatiq with the programs `race/ordinary_*.py`
- `traffic.py` draws mixed traffic
- `ledger.py` derives figures from the times that the functions record
"""
