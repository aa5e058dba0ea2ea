"""ACME configuration, read from Proxmox VE's files without the keys and passwords in them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from parsers import task_index
from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

PRODUCTION = "https://acme-v02.api.letsencrypt.org/directory"
STAGING = "https://acme-staging-v02.api.letsencrypt.org/directory"
"""Let's Encrypt's staging directory: its certificates are not trusted, and its rate limits are generous."""
STANDALONE = "standalone"
"""The built-in plugin, with which the node answers the challenge on port 80 itself."""


@dataclass(frozen=True, slots=True)
class AcmePlugin:
    """An ACME plugin, which validates a domain.

    Attributes:
        name: the ID by which domains refer to the plugin.
        kind: ``dns`` or ``standalone``.
        api: the DNS provider's API; empty if there is none.
    """

    name: str
    kind: str
    api: str = ""


@dataclass(frozen=True, slots=True)
class AcmeFacts:
    """The ACME configuration of one node.

    Attributes:
        settings: the ACME lines of the node's configuration, in the form that ``pvenode config set`` accepts.
        accounts: the directory URL of each account, by account name.
        last_order_status: the status of the node's last certificate order; empty if there was none.
    """

    settings: Mapping[str, str] = field(default_factory=dict)
    accounts: Mapping[str, str] = field(default_factory=dict)
    plugins: tuple[AcmePlugin, ...] = ()
    last_order_status: str = ""

    @property
    def account(self) -> str:
        """The account with which the node orders certificates."""
        return _properties(self.settings.get("acme", "")).get("account", "default")

    @property
    def domains(self) -> Mapping[str, str]:
        """The domains that the node orders a certificate for, each with its plugin."""
        plain = _properties(self.settings.get("acme", "")).get("domains", "")
        found = dict.fromkeys((domain for domain in plain.split(";") if domain), STANDALONE)
        for key, value in sorted(self.settings.items()):
            if key != "acme":
                first, *more = value.split(",")
                found[first.removeprefix("domain=")] = _properties(",".join(more)).get("plugin", STANDALONE)
        return found


def _properties(text: str) -> dict[str, str]:
    return dict(part.partition("=")[::2] for part in text.split(",") if "=" in part)


# The file name of a deactivated account begins with an underscore.
_READ = r"""
sed -n 's/^\(acme[a-z0-9]*: .*\)/setting \1/p' /etc/pve/local/config 2>/dev/null
cd /etc/pve/priv/acme 2>/dev/null || exit 0
for f in [!_]*; do
  if [ "$f" = plugins.cfg ]; then
    sed -n 's/^\([a-z]*\): *\(.*\)/plugin \1 \2/p; s/^[[:space:]]*api \(.*\)/api \1/p' "$f"
  elif [ -f "$f" ]; then
    printf "account %s %s\n" "$f" "$(sed -n 's/^ *"directory" *: *"\([^"]*\)".*/\1/p' "$f")"
  fi
done
"""
SOURCES = (
    Source("acme", _READ, 4, needs_pmxcfs=True),
    Source("acme-orders", "grep -hE ':acme(newcert|renew):' /var/log/pve/tasks/index | tail -n 1", 3),
)


def parse_acme(answers: Answers) -> Seen[AcmeFacts]:
    """Return the node's ACME configuration and the status of its last order."""
    orders = answers.read("acme-orders", "/var/log/pve/tasks/index", _order_status).or_none or ""
    return answers.read("acme", "/etc/pve/priv/acme", lambda text: _parse(text, orders))


def _order_status(text: str) -> str:
    return next((task.status or "" for task in task_index.read(text)), "") if text else ""


def _parse(text: str, ended: str) -> AcmeFacts:
    settings, accounts, plugins = {}, {}, [AcmePlugin(STANDALONE, STANDALONE)]
    for line in text.splitlines():
        label, _, rest = line.partition(" ")
        first, _, more = rest.partition(" ")
        if label == "setting":
            settings[first.rstrip(":")] = more
        elif label == "account":
            accounts[first] = more
        elif label == "plugin" and more != STANDALONE:
            plugins.append(AcmePlugin(more, first))
        elif label == "api" and len(plugins) > 1:
            plugins[-1] = AcmePlugin(plugins[-1].name, plugins[-1].kind, rest)
        elif label != "plugin":
            raise ParseError("acme", "unexpected line", excerpt=line)
    return AcmeFacts(settings, accounts, tuple(plugins), ended)


ACME = ParsedSection("acme", SOURCES, parse_acme)
"""ACME accounts and plugins, and the domains for which the node orders certificates."""
