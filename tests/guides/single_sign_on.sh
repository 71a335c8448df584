# shellcheck shell=bash
shown '[security.oidc]' >outpost.toml
(umask 077 && echo 'a secret' >oidc.secret)
run 'session/provider' 'Plant ID'
