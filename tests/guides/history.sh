# shellcheck shell=bash
run "'plant/#' --since 6h" '40\.5.*plant/7/data'
run --summary 'motor\.rpm +2 +900 +1050 +1200'
run --last 'plant/7/data  .*1200'
run --field ',pump-7,40\.5,1200,'
run 'rule test' 'message 2, plant/7/data: fired'
run --replay 'below trial/: 2'
shown '[history]' >history.toml
outpost config check history.toml
