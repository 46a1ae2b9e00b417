"""The parts of `tests/acceptance/test_celery_differential.py`.

`observed.py` is an application that notes all that it can observe, `scenario.py` is its sender, and
`comparison.py` turns the notes of both into fields. The first two are copied into a project.

`test_celery_effects.py` uses the others: `changes.py` has a value for each setting and option,
`effects.py` is an application with these values, and `probes.py` observes their effects.
"""
