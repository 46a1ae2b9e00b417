"""The options of a send, by how the comparison covers them."""

OPTIONS = {
    "args": [1],
    "kwargs": {"password": "tea"},
    "task_id": "00000000-0000-4000-8000-000000000001",
    "root_id": "00000000-0000-4000-8000-000000000002",
    "parent_id": "00000000-0000-4000-8000-000000000003",
    "argsrepr": "(one,)",
    "kwargsrepr": "{hidden}",
    "shadow": "alias",
    "origin": "the shop",
    "headers": {"tenant": 7},
    "expires": 3600,
    "retries": 2,
    "time_limit": 600,
    "soft_time_limit": 500,
    "replaced_task_nesting": 1,
    "priority": 4,
    "serializer": "pickle",
    "compression": "gzip",
    "delivery_mode": 1,
    "reply_to": "answers",
    "correlation_id": "order-7",
    "message_id": "message-7",
    "app_id": "shop",
    "type": "order",
    "timestamp": 1600000000,
    "shop_user": "ann",
}
"""The case `options` sends these; the last one is the sender's own."""
IN_OTHER_CASES = """chain chord countdown eta group_id group_index ignore_result link link_error
stamped_headers"""
IN_OTHER_TESTS = "connection exchange exchange_type queue retry retry_policy routing_key"
ONLY_FOR_THE_SENDER = """add_to_parent confirm_timeout declare event_dispatcher immediate mandatory
producer publisher result_cls route_name router task_type timeout"""
"""Celery or kombu uses them before the message leaves."""
SET_BY_CELERY = """application_headers body callbacks content_encoding content_type
create_sent_event errbacks expiration message name now timezone"""
CHECKED_BY_RABBITMQ = "cluster_id user_id"
"""They are properties like `app_id`, but the broker restricts their values."""
