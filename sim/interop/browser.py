"""A person with a browser, who logs in at a provider and allows a client what it asks for."""

import html.parser
import urllib.parse

import requests

from process import Failed, require

CALLBACK = "https://client.example/callback"
PAGES_MAX = 20


class Form(html.parser.HTMLParser):
    """The first form of a page, with the values that a browser would send."""

    def __init__(self, page):
        super().__init__()
        self.action, self.fields = None, {}
        self.feed(page)

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        if tag == "form" and self.action is None:
            self.action = attributes.get("action") or ""
        elif tag in ("button", "input") and attributes.get("name") and self.action is not None:
            self.fields.setdefault(attributes["name"], attributes.get("value") or "")


class Browser:
    def __init__(self):
        self.session = requests.Session()

    def fill(self, form, answers):
        """Returns the fields that the person submits."""
        return {name: answers.get(name, value) for name, value in form.fields.items()}

    def visit(self, url, **answers):
        """Opens a page, follows it, and submits each form with these answers. Returns the parameters with which the
        provider returns to the client, or none if it ends on a page of its own.
        """
        answer = self.session.get(url, allow_redirects=False, timeout=30)
        for _ in range(PAGES_MAX):
            if answer.is_redirect:
                url = urllib.parse.urljoin(answer.url, answer.headers["Location"])
                if url.startswith(CALLBACK):
                    return dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(url).query))
                answer = self.session.get(url, allow_redirects=False, timeout=30)
                continue
            require(answer.ok, f"{answer.url} answers", f"{answer.status_code}: {answer.text[:500]}")
            form = Form(answer.text)
            if form.action is None:
                return {}
            fields = self.fill(form, answers)
            target = urllib.parse.urljoin(answer.url, form.action)
            answer = self.session.post(target, data=fields, allow_redirects=False, timeout=30)
        raise Failed(f"the provider shows more than {PAGES_MAX} pages; the last is {answer.url}")
