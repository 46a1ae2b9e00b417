"""Installs Postgres and RabbitMQ over SSH, with generated passwords and verified TLS."""
