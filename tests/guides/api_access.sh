shown 'name = "ann"' >outpost.toml
outpost passwd ann --hash-only <<<'her password' >ann.password
start_node outpost node -c outpost.toml
run 'key ls' grafana
run 'key rm'
refused 401 outpost actors --token-file grafana.key
run 'curl -b cookies' operator
run 'audit ls' grafana
