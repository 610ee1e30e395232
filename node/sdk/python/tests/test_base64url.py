"""Strangers choose the text that is decoded, so it must cause neither a warning nor another error than ValueError."""

import unittest
import warnings

from exequatur_sdk._jose import decode


class Base64url(unittest.TestCase):
    def test_the_other_alphabet_is_refused_without_a_warning(self):
        for text in "AA+A", "AA/A":
            with self.subTest(text), warnings.catch_warnings(action="error"), self.assertRaises(ValueError):
                decode(text)
