"""ACME's files, read without the secrets in them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.acme import SOURCES, STAGING, AcmeFacts, AcmePlugin, parse_acme
from tests.support.sources import run

pytestmark = pytest.mark.clocked

ACCOUNT = f"""{{
   "account" : {{
      "contact" : [
         "mailto:a@example.com"
      ],
      "status" : "valid"
   }},
   "directory" : "{STAGING}",
   "key" : "-----BEGIN RSA PRIVATE KEY-----secret",
   "location" : "https://acme-staging-v02.api.letsencrypt.org/acme/acct/1"
}}
"""
PLUGINS = """\
dns: cloudflare
\tapi cf
\tdata Q0ZfVG9rZW49c2VjcmV0
\tvalidation-delay 30

standalone: standalone
"""
UPID = "UPID:pve01:0000A1B2:0009FD5B:6B01211B:{}::root@pam: 6B012127 {}\n"


def look(node: Path) -> AcmeFacts:
    sources = [
        replace(one, shell=one.shell.replace("/etc/", f"{node}/etc/").replace("/var/", f"{node}/var/"))
        for one in SOURCES
    ]
    answers = run(*sources)
    assert b"secret" not in answers.by_name["acme"].stdout
    assert b"Q0Zf" not in answers.by_name["acme"].stdout
    found = parse_acme(answers).value
    assert found is not None
    return found


def write(node: Path, path: str, text: str) -> None:
    (node / path).parent.mkdir(parents=True, exist_ok=True)
    (node / path).write_text(text)


def test_accounts_plugins_domains_and_the_last_order(tmp_path: Path) -> None:
    write(tmp_path, "etc/pve/priv/acme/staging", ACCOUNT)
    write(tmp_path, "etc/pve/priv/acme/_deactivated_old_0", ACCOUNT)
    write(tmp_path, "etc/pve/priv/acme/plugins.cfg", PLUGINS)
    settings = (
        "acme: account=staging,domains=a.example.com;b.example.com\nacmedomain0: c.example.com,plugin=cloudflare\n"
    )
    write(tmp_path, "etc/pve/local/config", f"#a note\n{settings}startall-onboot-delay: 5\n")
    orders = (
        UPID.format("acmenewcert", "no such domain") + UPID.format("qmstart", "OK") + UPID.format("acmerenew", "OK")
    )
    write(tmp_path, "var/log/pve/tasks/index", orders)

    found = look(tmp_path)

    assert found.accounts == {"staging": STAGING}
    assert found.plugins == (AcmePlugin("standalone", "standalone"), AcmePlugin("cloudflare", "dns", "cf"))
    assert found.account == "staging"
    assert found.domains == {
        "a.example.com": "standalone",
        "b.example.com": "standalone",
        "c.example.com": "cloudflare",
    }
    assert found.last_order_status == "OK"


def test_a_cluster_that_never_used_it(tmp_path: Path) -> None:
    write(tmp_path, "etc/pve/local/lrm_status", "")

    assert look(tmp_path) == AcmeFacts(plugins=(AcmePlugin("standalone", "standalone"),))
