"""Runs the tasks of a Celery application through Celery's own tracer; imported only if a processor has one."""
