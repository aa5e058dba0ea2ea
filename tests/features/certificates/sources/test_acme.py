"""Tests for reading the ACME configuration of a node without its secrets."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.features.certificates.sources.acme import SOURCES, STAGING, AcmeFacts, AcmePlugin, parse_acme
from tests.support.local_sources import run_sources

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


def read_acme_facts(node: Path) -> AcmeFacts:
    sources = [
        replace(source, shell=source.shell.replace("/etc/", f"{node}/etc/").replace("/var/", f"{node}/var/"))
        for source in SOURCES
    ]
    answers = run_sources(*sources)
    assert b"secret" not in answers.by_name["acme"].stdout
    assert b"Q0Zf" not in answers.by_name["acme"].stdout
    facts = parse_acme(answers).value
    assert facts is not None
    return facts


def write(node: Path, path: str, text: str) -> None:
    (node / path).parent.mkdir(parents=True, exist_ok=True)
    (node / path).write_text(text)


def test_acme_facts_contain_accounts_plugins_domains_and_the_status_of_the_last_order(tmp_path: Path) -> None:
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

    facts = read_acme_facts(tmp_path)

    assert facts.accounts == {"staging": STAGING}
    assert facts.plugins == (AcmePlugin("standalone", "standalone"), AcmePlugin("cloudflare", "dns", "cf"))
    assert facts.account == "staging"
    assert facts.domains == {
        "a.example.com": "standalone",
        "b.example.com": "standalone",
        "c.example.com": "cloudflare",
    }
    assert facts.last_order_status == "OK"


def test_acme_facts_contain_only_the_standalone_plugin_if_acme_was_never_used(tmp_path: Path) -> None:
    write(tmp_path, "etc/pve/local/lrm_status", "")

    assert read_acme_facts(tmp_path) == AcmeFacts(plugins=(AcmePlugin("standalone", "standalone"),))
