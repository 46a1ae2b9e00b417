"""Runs the tasks of a Celery application through Celery's own tracer.

It is imported only if a processor has such an application.
"""
