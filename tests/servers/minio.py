"""A private MinIO server: own port and folder, loopback only, ended by pid."""

import os
import shutil
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.servers.ports import free_port
from tests.support.cluster import until

CREDENTIALS = {"AWS_ACCESS_KEY_ID": "flowctl-test", "AWS_SECRET_ACCESS_KEY": "not-a-secret"}
BUCKET = "values"


def program() -> str | None:
    """Return the path of the server; `.ci/servers` installs it."""
    return shutil.which("minio") or shutil.which("/opt/flowctl-minio/bin/minio")


class MinioServer:
    """One server with one bucket."""

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="flowctl-minio-"))
        self._address = f"127.0.0.1:{free_port()}"
        self.endpoint = f"http://{self._address}"
        self.url = f"s3://{BUCKET}/flows?endpoint={self.endpoint}"
        self._process: subprocess.Popen[bytes] | None = None

    def client(self) -> Any:
        import boto3
        from botocore.config import Config

        return boto3.Session(*CREDENTIALS.values()).client(
            "s3",
            endpoint_url=self.endpoint,
            region_name="us-east-1",
            config=Config(retries={"total_max_attempts": 1}, proxies={}),
        )

    def keys(self) -> list[str]:
        with closing(self.client()) as client:
            found = client.list_objects_v2(Bucket=BUCKET).get("Contents", ())
        return [item["Key"] for item in found]

    def start(self) -> MinioServer:
        """Start it, also after `stop`, and wait until its bucket can be used."""
        user, password = CREDENTIALS.values()
        self._process = subprocess.Popen(
            [str(program()), "server", "--address", self._address, str(self.folder / "data")],
            env={
                "PATH": os.defpath,
                "HOME": str(self.folder),
                "MINIO_ROOT_USER": user,
                "MINIO_ROOT_PASSWORD": password,
                "MINIO_BROWSER": "off",
                "MINIO_UPDATE": "off",
                "MINIO_CALLHOME_ENABLE": "off",
            },
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        until(self._has_bucket, "MinIO has its bucket")
        return self

    def _has_bucket(self) -> bool:
        from botocore.exceptions import BotoCoreError, ClientError

        with closing(self.client()) as client:
            try:
                if not client.list_buckets()["Buckets"]:
                    client.create_bucket(Bucket=BUCKET)
            except BotoCoreError, ClientError:
                return False
        return True

    def stop(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait(30)

    def close(self) -> None:
        """End it and remove its folder."""
        self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)
