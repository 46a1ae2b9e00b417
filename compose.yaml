# A cluster on this machine: Postgres, RabbitMQ, a scheduler and two agents. See docs/guides/kubernetes.md.
name: flowctl

x-flowctl: &flowctl
  image: localhost/flowctl
  build:
    context: .
    dockerfile: Containerfile
  # Removes the processes that a killed worker leaves behind.
  init: true
  restart: unless-stopped
  environment:
    FLOWCTL_STATE: postgresql://flowctl:flowctl@postgres/flowctl
    FLOWCTL_BROKER: amqp://flowctl:flowctl@rabbitmq/

services:
  postgres:
    image: ${POSTGRES_IMAGE:-docker.io/library/postgres:15}
    environment:
      POSTGRES_USER: flowctl
      POSTGRES_PASSWORD: flowctl
      # Images of Postgres 18 and newer have another default.
      PGDATA: /var/lib/postgresql/data
    ports: ["127.0.0.1:${POSTGRES_PORT:-5432}:5432"]
    volumes: ["postgres:/var/lib/postgresql/data"]

  rabbitmq:
    image: ${RABBITMQ_IMAGE:-docker.io/library/rabbitmq:3.13}
    # The folder with the queues is named after the host.
    hostname: rabbitmq
    environment:
      RABBITMQ_DEFAULT_USER: flowctl
      RABBITMQ_DEFAULT_PASS: flowctl
    ports: ["127.0.0.1:${RABBITMQ_PORT:-5672}:5672"]
    volumes: ["rabbitmq:/var/lib/rabbitmq"]

  scheduler:
    <<: *flowctl
    command: sh -c 'until flowctl db migrate; do sleep 1; done; exec schedulerd --name scheduler --port 8080'

  # Both agents are on this machine, so each offers a part of it.
  agent1:
    <<: *flowctl
    command: agentd --name agent1 --slots 2 --memory 1GB --port 8080 --stop-workers --drain-timeout 30
    # At least 15 seconds more than --drain-timeout, the time that running calls have to end.
    stop_grace_period: 60s

  agent2:
    <<: *flowctl
    command: agentd --name agent2 --slots 2 --memory 1GB --port 8080 --stop-workers --drain-timeout 30
    stop_grace_period: 60s

volumes:
  postgres:
  rabbitmq:
