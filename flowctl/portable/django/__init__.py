"""Django in executors: its set-up, its database connections, and the backend for `django.tasks`.

Only `loading`, `messages` and `description` may be imported where Django is not installed.
"""
