"""Mask text word by word. Only punctuation, numbers and the words in ``vocabulary.txt`` are kept.

A name therefore needs no rule of its own, wherever it occurs and however it is encoded. The patterns here are for
identifiers that look like numbers, and for values whose form a parser depends on.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable
from functools import cache
from pkgutil import get_data

from pvefleet.features.anonymize.addresses import mask_address

_START, _END = r"(?<![^\W_])", r"(?![^\W_])"
_HEX = "[0-9A-Fa-f]"
_GROUP = f"{_HEX}{{1,4}}"
_LENGTH = r"(?:/\d{1,3}(?!\w|\.\d))?"
_HARMLESS = (
    r"(?<=:)[0-9A-F]{8}:[0-9A-F]{8,9}:[0-9A-F]{8}(?=:)",  # the process and start time in a UPID
    r"(?:(?<=: )|(?<=: [01] ))[5-7][0-9A-F]{7}(?= |$)",  # the end time after a UPID
    r"20\d{6}-\d{6}-[0-9a-f]{4}(?:-[0-9a-f]{8})?",  # a run ID
    r"20\d\d(?:[-_]\d\d){2,5}",  # the time in the name of a backup or snapshot
    r"(?:0000:)?[0-9a-f]{2}:[01][0-9a-f]\.[0-7]",  # a PCI address
    r"\d(?:\.\d+)?e[-+]\d\d|0\.\d+",  # a fraction, which may be as long as an identifier
    r"(?<=stats\.knet\.)node\d+",  # a node ID in a cmap key
    r"(?<![^ (\"])[0-9a-f]{1,2}\.[0-9a-f]{1,5}(?![.-])",  # a ring ID or a placement group
    r"(?<=\.)\d{1,3}-pve\d{1,2}",  # the end of a package version
    r"0x[0-9a-f]{1,4}|0x0000[0-9a-f]{4}",  # flags or a node ID
)
_RARE_HEX = (
    rf"{_HEX}{{2}}(?:-{_HEX}{{2}}){{5,}}|{_HEX}{{4}}(?:\.{_HEX}{{4}}){{2}}",  # other notations of a MAC address
    rf"{_HEX}{{8}}(?::{_HEX}{{8}}){{3}}",  # the UUID of an md array
    rf"(?<=(?i:uuid)[=/]){_HEX}{{4}}-{_HEX}{{4}}",  # the UUID of a FAT file system
    rf"(?<=::ffff:){_GROUP}:{_GROUP}",  # an IPv4 address in hex
)
_VALUE = re.compile(
    rf"(?P<ssh_key>{_START}AAAA[A-Za-z0-9+/]{{8,}}=*)"
    rf"|(?P<address>(?<!\d)\d+(?:\.\d+){{3,}}{_LENGTH}"
    rf"|(?<!{_HEX}){_HEX}{{4}}(?:(?::{_GROUP}){{7,}}|(?::{_GROUP}){{0,6}}::(?:{_GROUP}(?::{_GROUP})*)?){_END}"
    rf"(?!\.\d+\.){_LENGTH})"
    rf"|(?P<hex>{_HEX}{{8}}(?:-{_HEX}{{4}}){{3}}-{_HEX}{{12}}|(?<!\d){_HEX}{{2}}(?::{_HEX}{{2}}){{5,}}"
    rf"|{_START}(?:{'|'.join(_RARE_HEX)})){_END}"
    rf"|{_START}(?:"
    r"(?P<address_in_name>ip(?:-\d{1,3}){2,4}|\d{1,3}(?:[-_]\d{1,3}){3,})"
    rf"|(?P<harmless>{'|'.join(_HARMLESS)})(?!\.\d)){_END}"
)
_SEPARATOR = re.compile(r"(\n|\\(?:[\\nrt]|040|x2d))")
"""A line break, or an escape sequence that is not part of a word."""
_WORD = re.compile(rf"(?:%{_HEX}{{2}}|\\[ux](?={_HEX}{{2}})|\\(?=[0-9A-F]{{2}})|&#|[A-Za-z0-9]|[^\x00-\x7f])+")
"""Letters and digits, including encoded ones, whose codes would otherwise pass for numbers."""
_COMPOUND = re.compile(rf"{_WORD.pattern}(?:[-_]{_WORD.pattern})*")
_QUANTITY = re.compile(r"[0-9]{1,17}(?:[KMGTkmgt]i?[Bb]?|[Bsdh]|ms|min)?|20[0-9]{6}T[0-9]{4,6}Z?")
_DEVICE = re.compile(
    r"(?:sd|vd|xvd)[a-d]?[a-z]#?|(?:nvme|md|zd|loop|rbd|nbd)#(?:[cnp]#)*|(?:en|ib)(?:(?:np|[opsfvdu])#)+"
)
_DIGEST = re.compile(f"(0x)?({_HEX}{{8,}})")
_INDEX = re.compile("[0-9]{1,4}")
_MAC_DIGITS = 12
_MIN_SERIAL_DIGITS = 6


@cache
def vocabulary() -> frozenset[str]:
    """Return the words that are kept, in lower case. ``#`` stands for a number of up to four digits."""
    lines = (get_data(__package__, "vocabulary.txt") or b"").decode().splitlines()
    return frozenset(word for line in lines if not line.startswith("# ") for word in line.split())


class Pseudonyms:
    """The pseudonyms of one recording. Equal values get equal pseudonyms. *key* must be random and is never stored."""

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._numbers: dict[str, int] = {}
        self._serial_numbers: set[str] = set()
        self._cached_line = cache(self._mask_line)
        self._cached_compound = cache(self._mask_compound)

    def add_serial_number(self, text: str) -> None:
        """Mask the long numbers in *text* wherever they occur. Call this before any text is masked."""
        words = (word for word in _WORD.findall(text) if not word.isalpha())
        self._serial_numbers.update(word for word in words if len(word) >= _MIN_SERIAL_DIGITS)

    def mask(self, text: str) -> str:
        """Return *text* with pseudonyms for its addresses, identifiers and unknown words."""
        parts = _SEPARATOR.split(text)
        parts[::2] = map(self._cached_line, parts[::2])
        return "".join(parts)

    def mask_every_word(self, text: str) -> str:
        """Return *text* with pseudonyms for all words, including numbers and known words."""
        return _WORD.sub(lambda word: self._mask_word(word[0]), text)

    def name_for(self, text: str) -> str:
        """Return one pseudonym for all of *text*. Texts that differ only in case get pseudonyms that do the same."""
        if not text.strip():
            return text
        name = f"anon{self._numbers.setdefault(text.lower(), len(self._numbers) + 1):03}"
        return name if text == text.lower() else name.upper() if text.isupper() else name.title()

    def digest(self, text: str, length: int) -> str:
        """Return *length* hex digits that stand for *text*."""
        return hashlib.shake_256(self._key + text.encode(errors="backslashreplace")).hexdigest(length)[:length]

    def _mask_line(self, line: str) -> str:
        return rewrite(line, _VALUE, self._mask_value, self._mask_words)

    def _mask_words(self, text: str) -> str:
        return _COMPOUND.sub(lambda match: self._cached_compound(match[0]), text)

    def _mask_value(self, match: re.Match[str]) -> str:
        text = match[0]
        if match["harmless"] and text not in self._serial_numbers:
            return text
        if match["ssh_key"]:
            return f"AAAA{self.digest(text, 40)}"
        if match["hex"]:
            return self.mask_hex(text)
        try:
            return mask_address(text, self._key)
        except ValueError:
            return self.name_for(text)

    def _mask_compound(self, text: str) -> str:
        """Mask words that are joined by dashes or underscores. The number in ``customer-4711`` is part of the name."""
        parts = re.split("([-_])", text)
        is_known = self._is_known(next((word for word in parts[::2] if not word.isdecimal()), "0"))
        for index in range(0, len(parts), 2):
            word = parts[index]
            is_known = self._is_known(word) and (is_known or not word.isdecimal())
            parts[index] = word if is_known else self._mask_word(word)
        return "".join(parts)

    def _is_known(self, word: str) -> bool:
        shape = _INDEX.sub("#", word.lower())
        is_harmless = shape in vocabulary() or _QUANTITY.fullmatch(word) or _DEVICE.fullmatch(shape)
        return bool(is_harmless) and word not in self._serial_numbers

    def _mask_word(self, word: str) -> str:
        if match := _DIGEST.fullmatch(word):
            return (match[1] or "") + self.mask_hex(match[2])
        return self.name_for(word)

    def mask_hex(self, text: str) -> str:
        """Replace the hex digits of *text*, and keep its separators and case. A decimal number stays decimal."""
        digits = "".join(re.findall(_HEX, text)).lower()
        if set(digits) in ({"0"}, {"f"}):
            return text
        masked = self.digest(digits, len(digits))
        if text.isdecimal():
            return "".join(str(1 + int(digit, 16) % 9) for digit in masked)
        if len(digits) == _MAC_DIGITS:
            masked = f"02{masked[2:]}"  # a locally administered unicast address
        remaining = iter(masked.upper() if text.isupper() else masked)
        return re.sub(_HEX, lambda _: next(remaining), text)


def rewrite(
    text: str, pattern: re.Pattern[str], matched: Callable[[re.Match[str]], str], between: Callable[[str], str]
) -> str:
    """Return *text* with *matched* applied to each match of *pattern*, and *between* to everything else."""
    parts, position = [], 0
    for match in pattern.finditer(text):
        parts += [between(text[position : match.start()]), matched(match)]
        position = match.end()
    return "".join((*parts, between(text[position:])))
