network: webhook
processors:
  webhook:
    description: Post each value as JSON to WEBHOOK_URL, signed if WEBHOOK_SECRET is set.
    source:
      code: |
        """Webhooks."""

        import hashlib
        import hmac
        import json
        import os

        from flowctl.portable import http_client, http_exchange


        def send(payload: object, context) -> int:
            """Post a value as JSON to WEBHOOK_URL and return the status of the response.

            `Idempotency-Key` is the same in each attempt. With WEBHOOK_SECRET, `X-Signature-256` is the
            HMAC-SHA256 of the body, as GitHub writes it. Any status from 300 fails the call.
            """
            url = os.environ["WEBHOOK_URL"]
            try:
                name = http_exchange.origin(url)  # the path of a webhook is often its secret
            except ValueError as error:
                raise ValueError(f"WEBHOOK_URL: {error}") from None
            body = json.dumps(payload).encode()
            headers = {"Content-Type": "application/json", "Idempotency-Key": context.call_id}
            if secret := os.environ.get("WEBHOOK_SECRET"):
                digest = hmac.new(secret.encode(), body, hashlib.sha256).hexdigest()
                headers["X-Signature-256"] = f"sha256={digest}"
            response = http_client.request("POST", url, headers, body, repeatable=True, follow=False, name=name)
            return response.status
    sockets: {send: send}
    env: {WEBHOOK_URL: "http://localhost:8080/"}
    retry: {max: 5, on: [ConnectionError, TimeoutError]}
