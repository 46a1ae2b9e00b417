"""The RabbitMQ broker; only this package uses pika.

`broker` implements the interface. `loop` is the only thread that touches pika; `connection` is a
connection that reconnects, and `channel_script` a dialogue over a channel. `publish` pipelines
confirms. `consume` delivers messages: `turns` decides which queue is asked for them, and
`consumer_channel` asks. `admin` inspects and moves messages with a `queue_reader`, `topology`
declares queues, `arguments` defines their arguments and translates errors, and `amqp` encodes and
decodes messages. `management` manages users and policies.
"""
