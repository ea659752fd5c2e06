"""Saves of real databases and other programs whose machines are killed."""
