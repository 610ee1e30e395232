<?xml version="1.0" encoding="UTF-8"?>
<testsuite name="{{ drill }}" tests="{{ (criteria | length) + (errors | length) }}" failures="{{ criteria | rejectattr("ok") | list | length }}" errors="{{ errors | length }}" time="{{ seconds }}">
{%- for criterion in criteria %}
  <testcase classname="{{ drill }}" name="{{ criterion.name }}">
  {%- if not criterion.ok %}<failure>{{ criterion.finding }}</failure>{% elif not criterion.tested %}<skipped/>{% endif -%}
  </testcase>
{%- endfor %}
{%- for reason in errors %}
  <testcase classname="{{ drill }}" name="validity"><error>{{ reason }}</error></testcase>
{%- endfor %}
</testsuite>
