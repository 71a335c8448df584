# shellcheck shell=bash
shown 'dialect = "go-auth"' >outpost.toml
job python3 "$REPO/tests/guides/login_service.py"
eventually curl -s http://127.0.0.1:8000/
run 'outpost why' 'refused by the login service: HTTP 200, "not your topic"'
