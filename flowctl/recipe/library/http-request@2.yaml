network: http-request
processors:
  http-request:
    description: Send HTTP requests and return the responses.
    source:
      code: |
        """HTTP requests."""

        from __future__ import annotations

        import base64
        from email.message import Message
        from urllib.parse import urlencode

        from flowctl.portable import http_client, json_values

        _KEYS = ("url", "method", "body", "headers", "timeout")


        def request(
            url: str | dict,
            method: str = "GET",
            body: object = None,
            headers: dict[str, str] | None = None,
            timeout: float = 30.0,
            *,
            context,
        ) -> dict:
            """Send an HTTP request and return `status`, `headers` and `body` of the response.

            `url` may be an object with these parameters as keys. A `body` that is not text is sent as JSON,
            or as a form if Content-Type names that. JSON is decoded, text is returned as text, and other
            bodies as Base64, with `"encoding": "base64"`. Status 400 and higher fails the call.
            POST and PATCH are repeated only if the server did not process them, or if `headers` has an
            Idempotency-Key.
            """
            if isinstance(url, dict):
                if unknown := [key for key in url if key not in _KEYS]:
                    raise ValueError(f'unknown key "{unknown[0]}"; the keys are {", ".join(_KEYS)}')
                given = {"method": method, "body": body, "headers": headers, "timeout": timeout, **url}
                return request(**given, context=context)
            method = method.upper()
            if missing := [name for name, value in (headers or {}).items() if value is None]:
                raise ValueError(f"the header {missing[0]} is null; give it a value, or omit it")
            sent = {name: _text(value) for name, value in (headers or {}).items()}
            has_key = "idempotency-key" in map(str.lower, sent)
            if not has_key and method not in http_client.IDEMPOTENT:
                sent["Idempotency-Key"] = context.call_id  # the call runs again if its worker is killed
            content = None if body is None else _content(body, sent)
            response = http_client.request(method, url, sent, content, timeout=timeout, repeatable=has_key)
            return {
                "status": response.status,
                "headers": _headers(response.headers),
                **_body(response, f"{method} {http_client.address(url)}"),
            }


        def _text(value: object) -> str:
            return value if isinstance(value, str) else json_values.dump(value)


        def _content(body: object, headers: dict[str, str]) -> bytes:
            """Return the bytes of a body, and add its type to headers that have none."""
            default = "text/plain; charset=utf-8" if isinstance(body, str) else "application/json"
            name = next((name for name in headers if name.lower() == "content-type"), "Content-Type")
            declared = Message()
            declared[name] = headers.setdefault(name, default)
            charset = declared.get_content_charset() or "utf-8"
            if isinstance(body, dict) and declared.get_content_type() == "application/x-www-form-urlencoded":
                lists = {key: value if isinstance(value, list) else [value] for key, value in body.items()}
                pairs = [(key, "" if item is None else _text(item)) for key in lists for item in lists[key]]
                return urlencode(pairs, encoding=charset, errors="strict").encode()
            return _text(body).encode(charset)


        def _headers(received: Message) -> dict:
            """Return repeated headers joined by commas; several Set-Cookie, which contain commas, as a list."""
            found = {}
            for name in {name.lower(): name for name in received}.values():
                values = [" ".join(part.strip() for part in text.split("\n")) for text in received.get_all(name)]
                found[name] = values if values[1:] and name.lower() == "set-cookie" else ", ".join(values)
            return found


        def _body(response, name: str) -> dict:
            content_type = response.headers.get_content_type()
            if response.body and http_client.is_json(content_type):
                return {"body": http_client.json_of(response, name)}
            is_text = content_type.startswith("text/") and "Content-Type" in response.headers
            try:
                if is_text or response.headers.get_content_charset():
                    return {"body": http_client.text_of(response, name)}
                return {"body": response.body.decode()}
            except ValueError:
                return {"body": base64.b64encode(response.body).decode(), "encoding": "base64"}
    sockets: {request: request}
    retry: {max: 2, on: [ConnectionError, TimeoutError]}
