"""The wire format of AMQP 0-9-1 and the event loop, where they replace those of pika."""
