"""Installs Postgres and RabbitMQ over SSH, with generated passwords and verified TLS."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
