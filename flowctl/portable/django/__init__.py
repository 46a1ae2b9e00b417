"""Django in executors: its set-up, its database connections, and the backend for `django.tasks`.

Only `loading` may be imported where Django is not installed.
"""
