"""Plant made-up secrets in everything that a configuration backup copies."""

from __future__ import annotations

import random
import re
import string
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from pvefleet.features.recovery.backup.backup_on_node import HOST_SETTINGS
from tests.support.config_backups import write_node

_ALPHABETS = (string.ascii_lowercase, string.digits, string.ascii_letters + string.digits, string.hexdigits + "-")
_SHAPES = (
    *("{secret}", "{key}={secret}", "{key}: {secret}", "\t{key} {secret}", "{key}:\n  {secret}", "# {secret}"),
    *('{{"{key}": "{secret}"}}', "curl -u ops:{secret} https://example.net/", "https://example.net/hooks/{secret}"),
)
_VM = """\
#{secret}
args: -object secret,data={secret}
cipassword: {secret}
ciuser: {secret}
description: {secret}
sshkeys: ssh-ed25519%20{secret}
smbios1: uuid=81d53ec9-b4a4-4861-8b36-6b66ef95f998,serial={secret},product={secret},manufacturer={secret},sku={secret}
sata5: none,media=cdrom,serial={secret},model={secret}
{key}: {secret}
x{secret}

[before]
#{secret}
args: {secret}
"""
_CONTAINER = """\
#{secret}
entrypoint: /bin/app --login {secret}
env: A={secret}
lxc.environment: B={secret}
lxc.environment.runtime: C={secret}
lxc.init.cmd: /bin/app {secret}
lxc.hook.pre-start: sh -c 'login {secret}'
lxc.mount.entry: //nas/share mnt cifs password={secret} 0 0
"""
_KNOWN_FORMATS = {
    "etc/pve/storage.cfg": "\ncifs: office\n\toptions vers=3,password={secret}\n\t{key} {secret}\n",
    "etc/pve/datacenter.cfg": "#{secret}\nhttp_proxy: http://ops:{secret}@proxy:3128\n",
    "etc/pve/user.cfg": "user:ops@pve:1:0:{secret}:{secret}:{secret}:{secret}:{secret}:\npool:a:{secret}:::\n",
    "etc/pve/jobs.cfg": "vzdump: daily\n\tcomment {secret}\n\tnotes-template {secret}\n\tscript /bin/x {secret}\n",
    "etc/pve/vzdump.cron": "0 2 * * * root vzdump 1 --mailto {secret}\n0 3 * * * root login {secret}\n",
    "etc/pve/firewall/cluster.fw": "[RULES]\nIN ACCEPT -p tcp # {secret}\n",
    "etc/pve/sdn/vnets.cfg": "vnet: dmz\n\talias {secret}\n",
    "etc/pve/ha/manager_status": '{{"timestamp": 1, "{key}": "{secret}"}}',
    "etc/network/interfaces": "iface wlan0 inet manual\n\twpa-psk {secret}\n\tup login {secret}\n#{secret}\n",
    "etc/hosts": "10.9.9.9 nas # {secret}\n",
    "etc/fstab": "//nas/share /mnt/nas cifs noauto,password={secret} 0 0\n",
    "etc/systemd/system/mnt-a.mount": "[Unit]\nDescription={secret}\n[Mount]\nOptions=ro,pass={secret}\n",
}


@dataclass
class Planted:
    """Makes up secrets, and remembers them."""

    rng: random.Random
    secrets: list[str] = field(default_factory=list)

    def name(self) -> str:
        return "".join(self.rng.choices(string.ascii_lowercase, k=7))

    def fill(self, template: str) -> str:
        """Return *template* with a new secret for each ``{secret}``, and a random name for ``{key}``."""

        def secret(_match: re.Match[str]) -> str:
            self.secrets.append("".join(self.rng.choices(self.rng.choice(_ALPHABETS), k=self.rng.randint(12, 24))))
            return self.secrets[-1]

        return re.sub(r"\{secret\}", secret, template).format(key=self.name())

    def found_in(self, text: str) -> list[str]:
        return [secret for secret in self.secrets if secret in text]


def plant_in_backup(planted: Planted, root: Path, files: Mapping[str, str]) -> None:
    """Create a node in *root* that has *files*, further guests and files, and secrets in all of them."""
    guests = f"etc/pve/nodes/{root.name}"
    templates = _KNOWN_FORMATS | {f"{guests}/qemu-server/100.conf": _VM, f"{guests}/lxc/200.conf": _CONTAINER}
    directories = ("etc/pve", "etc/pve/priv", "etc/pve/sdn", guests, "etc/corosync", "etc/network/interfaces.d")
    for pattern in (*HOST_SETTINGS, *(f"{directory}/*{end}" for directory in directories for end in ("", ".cfg"))):
        templates.setdefault(pattern.replace("*", planted.name()), planted.rng.choice(_SHAPES) + "\n")
    contents = {**files, **{path: files.get(path, "") + planted.fill(text) for path, text in templates.items()}}
    write_node(root, contents)
    for path in (path for path in contents if not path.startswith("etc/pve/")):
        (root / path).chmod(planted.rng.choice((0o600, 0o640, 0o644, 0o755)))
    (root / "etc/network" / planted.name()).symlink_to(planted.fill("/run/{secret}"))
