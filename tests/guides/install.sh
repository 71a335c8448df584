for block in minisign 'apt install'; do skip_block "$block" 'needs a package; the package step of CI installs one'; done
skip_block 'tar -x' 'needs an archive; the package step of CI installs one'
run 'outpost man'
complete -p outpost
test -s ~/.local/share/man/man1/outpost-init.1
