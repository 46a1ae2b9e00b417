"""The part of a worker that serves Celery applications; it does not import Celery."""
