"""Made-up secrets in files with random names, formats and modes, and in the free-text fields of a guest."""

from __future__ import annotations

import gzip
import hashlib
import io
import string
import tarfile
import zipfile
from collections.abc import Iterator
from random import Random

DIRECTORIES = (
    *("/etc", "/etc/default", "/etc/systemd/system", "/etc/apt/sources.list.d", "/etc/cron.d", "/etc/modprobe.d"),
    *("/etc/network/if-up.d", "/etc/network/interfaces.d", "/etc/sysctl.d", "/etc/made-up/private", "/usr/local/bin"),
    *("/etc/pve", "/etc/pve/priv", "/etc/pve/firewall", "/var/lib/vz/snippets"),
)
LAYOUTS = (
    "{secret}\n",
    "{word} = {secret}\n",
    "{word}:\n  {word}:\n    {secret}\n",
    '{{"{word}": "{secret}"}}',
    "[Service]\nExecStart=/usr/bin/curl -u ops:{secret} https://{word}.example.test/\n",
    "#!/bin/sh\nipmitool -P {secret} sdr\n",
    "deb https://dl.example.test/{secret}/deb stable main\n",
    "\ufeff# {secret}\r\n{word} {secret}\r\n",
    "address 192.0.2.1 # {secret}\n",
    "\0\1{secret}",
)
KNOWN_FILES = {
    "/etc/hosts": "192.0.2.77 nas # {}\n",
    "/etc/fstab": "//nas/a /mnt/a cifs noauto,password={} 0 0\nhttps://dav.example.test/{} /mnt/b davfs noauto 0 0\n",
    "/etc/network/interfaces": "iface made0 inet manual\n\tpost-up curl -u ops:{}\n#{}\n",
    "/etc/pve/storage.cfg": "\n# {}\ncifs: nas\n\tserver nas\n\tshare a\n\tdisable\n\toptions pass={}\n\tpin {}\n\n",
    "/etc/pve/user.cfg": "user:ann@pve:1:0:{}:{}::{} for pve03::\npool:made-up:{} on pve03:::\n",
    "/etc/pve/datacenter.cfg": "#{}\nhttp_proxy: http://ann:{}@pve03\n",
    "/etc/pve/notifications.cfg": "webhook: chat\n\turl https://pve03.example.test/{}\n\n",
    "/etc/pve/firewall/cluster.fw": "[RULES]\nIN ACCEPT -p tcp -dport 22 # {}\n",
    "/etc/pve/mapping/usb.cfg": "stick\n\tdescription {}\n\tmap id=1234:5678,node=pve01,description={}\n\n",
}
"""Text to append to each file. Every pair of braces stands for a new secret."""
VM_FIELDS = (
    "#root login%3A {}\nargs: -spice password={}\ncipassword: {}\nciuser: {}\nsshkeys: {}\nlater-option: {}\n"
    "smbios1: uuid=5b0e1c52-0000-4000-8000-000000000100,serial={},product={}\n"
    "ide3: none,media=cdrom,serial={},model={}\n"
)
CT_FIELDS = (
    "env: PIN={}\n#{}\nentrypoint: /bin/app {}\nlxc.environment.runtime: SALT={}\nlxc.init.cmd: /sbin/init {}\n"
    "lxc.hook.pre-start: /bin/true {}\nlxc.mount.entry: //nas/a mnt cifs optional,pass={} 0 0\n"
)
SNAPSHOT = "\n[{name}]\n#{{}}\n#keep for {{}}\nargs: {{}}\nsnaptime: 1795000000\n"


class Secrets:
    """Makes up secrets that no rule can tell from other text, and finds them again."""

    def __init__(self, seed: object) -> None:
        self.random, self.planted = Random(str(seed)), list[str]()

    def word(self) -> str:
        return "".join(self.random.choices(string.ascii_lowercase, k=10))

    def new(self) -> str:
        digits = "".join(self.random.choices(string.digits, k=12))
        forms = self.word(), digits, f"{digits[:4]}-{digits[4:8]}-{digits[8:]}", f"Backup#{digits}", self.word().title()
        self.planted.append(self.random.choice(forms))
        return self.planted[-1]

    def fill(self, layout: str) -> str:
        return layout.format(*(self.new() for _ in range(layout.count("{}"))))

    def file_names(self, count: int) -> list[str]:
        suffixes = "", ".conf", ".cfg", ".service", ".yml", ".txt", ".fw"
        return [f"{self.random.choice(DIRECTORIES)}/{self.word()}{self.random.choice(suffixes)}" for _ in range(count)]

    def content(self) -> str:
        return self.random.choice(LAYOUTS).format(word=self.word(), secret=self.new())

    def mode(self) -> int:
        return self.random.choice((0o644, 0o644, 0o755, 0o640, 0o600))

    def found_in(self, data: bytes | str, *, with_checksums: bool = True) -> list[str]:
        """Return the secrets in *data* or in an archive inside it. A checksum would let someone guess a secret."""
        text = b"".join(_unpacked(data.encode() if isinstance(data, str) else data))
        found = [secret for secret in self.planted if secret.encode() in text]
        if with_checksums:
            found += [f"checksum of {secret}" for secret in self.planted if _checksum(secret) in text]
        return found


def _checksum(secret: str) -> bytes:
    return hashlib.sha256(secret.encode()).hexdigest()[:12].encode()


def _unpacked(data: bytes) -> Iterator[bytes]:
    yield data
    header, _, rest = data.partition(b"\n")
    if data.startswith(b"\x1f\x8b"):
        yield from _unpacked(gzip.decompress(data))
    elif data.startswith(b"PK\3\4"):
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            for name in archive.namelist():
                yield from _unpacked(archive.read(name))
    elif data[257:262] == b"ustar":
        with tarfile.open(fileobj=io.BytesIO(data)) as archive:
            for member in filter(tarfile.TarInfo.isreg, archive):
                yield from _unpacked(archive.extractfile(member).read())
    elif header.startswith((b"own ", b"everything ")):
        yield from _unpacked(rest)  # The guest configurations of a node.
