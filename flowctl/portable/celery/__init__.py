"""What senders, executors and discovery share for Celery applications.

`names` and `messages` need only the standard library; the other modules import the application's
Celery.
"""
