"""Two administrators install one host at once; its scheduler then reports an outage of the database."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from flowctl.features.hosts.rules import python_build
from tests.bare_hosts.administrator import Administrator
from tests.bare_hosts.chat import Chat
from tests.bare_hosts.machines import LONG, Site
from tests.support.cluster import until

INSTALL = ("host", "install", "h1", "--servers", "h1")
_TRUST_COMPANY = """
openssl req -x509 -newkey ed25519 -nodes -subj /CN=company-authority -keyout /dev/null \\
    -out /usr/local/share/ca-certificates/company.crt
update-ca-certificates
"""


@pytest.fixture(scope="module")
def installations(site: Site, admin: Administrator) -> list[subprocess.CompletedProcess[str]]:
    site.start("h1")
    people = (admin, Administrator(site, "colleague"))
    with ThreadPoolExecutor(2) as pool:
        return list(pool.map(lambda person: person.run(*INSTALL), people))


def test_two_installations_take_turns(
    installations: list[subprocess.CompletedProcess[str]],
) -> None:
    first, second = sorted(installations, key=lambda done: "unchanged" in done.stdout)
    assert "installed" in first.stdout
    assert "unchanged" in second.stdout
    assert "h1: waiting for `flowctl host install` of root@admin" in second.stderr


@pytest.mark.usefixtures("installations")
def test_the_provided_python_has_the_certificates_of_the_system(site: Site) -> None:
    def as_service_user(python: str, code: str) -> str:
        return site.sh("h1", 'runuser -u flowctl -- "$@"', python, "-c", code)

    provided = "/opt/flowctl/current/bin/python"
    assert as_service_user(provided, "import sys; print(sys.base_prefix)").startswith(
        f"/opt/flowctl/python-{python_build.VERSION}-"
    )

    site.sh("h1", _TRUST_COMPANY)
    listing = "import ssl; print(ssl.create_default_context().get_ca_certs())"
    assert "company-authority" in as_service_user(provided, listing)


@pytest.mark.usefixtures("installations")
def test_rabbitmq_stops_before_epmd(site: Site) -> None:
    assert "epmd.service" in site.sh("h1", "systemctl show -P After rabbitmq-server").split()


def test_plan_and_doctor_warn_of_the_next_debian(
    site: Site, admin: Administrator, installations: list[subprocess.CompletedProcess[str]]
) -> None:
    is_debian_12 = site.sh("h1", '. /etc/os-release; echo "$ID $VERSION_ID"') == "debian 12"
    texts = (installations[0].stderr, admin.attempt("doctor").stdout)
    assert ["RabbitMQ of Debian 13" in text for text in texts] == [is_debian_12] * 2


@pytest.mark.usefixtures("installations")
def test_a_restarted_scheduler_reports_the_database(site: Site, admin: Administrator) -> None:
    chat = Chat(admin)
    admin.run("alerts", "set", "-", stdin='[database-down]\nabove = "10s"')
    chat.subscribe()
    admin.run("alerts", "test", "chat")
    remembered = ("grep", "-q", "chat", "/var/lib/flowctl-scheduler/data/alerts-h1.json")
    until(lambda: site.run("h1", *remembered).returncode == 0, "the channel is stored", pause=1)
    site.sh("h1", "systemctl stop postgresql; systemctl restart flowctl-schedulerd")
    chat.await_line("database-down began", timeout=LONG)
    site.sh("h1", "systemctl start postgresql")
    chat.await_line("database-down ended", timeout=LONG)
    assert len(chat.lines("BEGAN critical database-down")) == 1
