# shellcheck shell=bash
retry 'outpost fleet' '^cellar@anonymous \(Cellar\) +degraded +check .*reported.battery is 9'
run 'fleet show' 'battery = 9 %'
run 'fleet adopt' '^adopted 0 descriptions$'
for keys in 'Freezer*' 'preset ='; do
    shown "$keys" >watch.toml
    outpost config check watch.toml
done
