"""Postgres and RabbitMQ on the host that `flowctl host install --servers` names (pure).

`facts` describes the host, `changes` decides what is done there, `names` chooses the host name for
the URLs, and `configuration` has the files of the servers and their URLs.
"""
