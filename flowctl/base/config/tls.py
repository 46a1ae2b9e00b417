"""Verification of servers whose certificate authority the user has named.

Python requires extensions that authorities made with plain `openssl req -x509` lack. Such an
authority is trusted as other clients do: chain, host name and dates are verified.
"""

import ssl
from typing import TYPE_CHECKING

lazy from requests.adapters import HTTPAdapter
lazy from urllib3.util import create_urllib3_context

if TYPE_CHECKING:
    from requests import Session


def allow_private_authority(context: ssl.SSLContext) -> None:
    """Verify certificates without the strict checks of their form."""
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT


def allow_in_session(session: Session) -> None:
    """Do the same for all requests of a session."""
    context = create_urllib3_context()
    allow_private_authority(context)
    adapter = HTTPAdapter()
    adapter.poolmanager.connection_pool_kw["ssl_context"] = context
    session.mount("https://", adapter)
