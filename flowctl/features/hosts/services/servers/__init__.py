"""Installing Postgres and RabbitMQ on a host over SSH, with generated passwords and verified TLS."""

from flowctl.lazy_modules import load_on_first_use

load_on_first_use(__name__)
