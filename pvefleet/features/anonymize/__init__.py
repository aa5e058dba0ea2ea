"""Anonymized recordings: only known sources and known words are kept, and all other words become pseudonyms."""
