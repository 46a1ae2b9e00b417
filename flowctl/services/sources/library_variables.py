"""The variables that libraries read while a task runs, which the import of a project cannot show.

Without `AWS_PROFILE`, for example, boto3 acts with the role of the host, in another account.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

_PREFIXES = {
    "AWS_": rb"boto3|botocore|aioboto3|aiobotocore|s3fs|awswrangler|storages\.backends\.s3\w*",
    "GOOGLE_": rb"google|googleapiclient|firebase_admin|gcsfs|storages\.backends\.gcloud",
    "AZURE_": rb"azure|adlfs|storages\.backends\.azure_storage",
    "OPENAI_": rb"openai|langchain_openai",
    "ANTHROPIC_": rb"anthropic|langchain_anthropic",
    "HF_": rb"huggingface_hub|transformers|sentence_transformers",
    "MLFLOW_": rb"mlflow",
    "SENTRY_": rb"sentry_sdk",
    "OTEL_": rb"opentelemetry",
    "TWILIO_": rb"twilio",
    "VAULT_": rb"hvac",
}
"""The beginnings of the names of variables, each with the modules that read them."""
_MODULE = re.compile(
    rb"""(?m)^[ \t]*(?:import|from)[ \t]+(\w+)|["'](storages\.backends\.\w+)\.""",
)
"""An import, also in a function, or a class of django-storages in a setting."""


def prefixes_for(files: Iterable[str]) -> set[str]:
    """Return how the variables of the libraries that these files use begin."""
    modules = set[bytes]()
    for file in files:
        if file.endswith(".py"):
            with suppress(OSError):  # the upload reports it
                modules.update(map(b"".join, _MODULE.findall(Path(file).read_bytes())))

    return {
        prefix
        for prefix, readers in _PREFIXES.items()
        if any(map(re.compile(readers).fullmatch, modules))
    }
