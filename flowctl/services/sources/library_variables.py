"""The variables that libraries read while a task runs, which the import of a project cannot show.

Without `AWS_PROFILE`, for example, boto3 acts with the role of the host, in another account. Only
variables that select an account or a place are listed. The credentials in a shell may be those of
the person who applies, so tasks get them only if the code or the recipe names them.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

_READERS = {
    "AWS_PROFILE AWS_DEFAULT_PROFILE AWS_REGION AWS_DEFAULT_REGION AWS_ENDPOINT_URL "
    "AWS_ENDPOINT_URL_S3": (
        rb"boto3|botocore|aioboto3|aiobotocore|s3fs|awswrangler|storages\.backends\.s3\w*"
    ),
    "GOOGLE_CLOUD_PROJECT GOOGLE_CLOUD_QUOTA_PROJECT": (
        rb"google|googleapiclient|firebase_admin|gcsfs|storages\.backends\.gcloud"
    ),
    "OPENAI_BASE_URL OPENAI_ORG_ID OPENAI_PROJECT_ID": rb"openai|langchain_openai",
    "ANTHROPIC_BASE_URL": rb"anthropic|langchain_anthropic",
    "MLFLOW_TRACKING_URI MLFLOW_EXPERIMENT_NAME": rb"mlflow",
    "VAULT_ADDR": rb"hvac",
}
"""Names of variables, with the modules that read them."""
_MAY_HAVE_LOGIN = re.compile("[@?]")
_MODULE = re.compile(
    rb"""(?m)^[ \t]*(?:import|from)[ \t]+(\w+)|["'](storages\.backends\.\w+)\.""",
)
"""An import, also in a function, or a class of django-storages in a setting."""


def read_by(files: Iterable[str], environ: Mapping[str, str]) -> set[str]:
    """Return the variables of the libraries that these files use, except URLs with a login."""
    modules = set[bytes]()
    for file in files:
        if file.endswith(".py"):
            with suppress(OSError):  # the upload reports it
                modules.update(map(b"".join, _MODULE.findall(Path(file).read_bytes())))

    return {
        name
        for names, readers in _READERS.items()
        if any(map(re.compile(readers).fullmatch, modules))
        for name in names.split()
        if not _MAY_HAVE_LOGIN.search(environ.get(name, ""))
    }
