"""Users, permissions and policies, through the management API of RabbitMQ."""
