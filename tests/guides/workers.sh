# shellcheck shell=bash
shown share_group >outpost.toml
# shellcheck disable=SC2016  # the dollar sign is part of the filter
run 'group_backlog' 'group="\$share/billing/orders/#"\} 300'
run '-C 300'
diff <(seq 1 300) "$OUT"
