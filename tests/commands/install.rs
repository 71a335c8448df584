//! The program's part in its packages: completions, manual pages, the sample configuration. `deploy/check` installs
//! the packages themselves.

use tokio::process::Command;

use crate::support::outpost::{binary, finish, outpost};
use crate::support::repository;

#[e2e]
async fn bash_completes_subcommands_and_their_flags() {
    let script = r#"source <("$0" completions bash)
        COMP_WORDS=(outpost shad) COMP_CWORD=1; _outpost outpost shad outpost; echo "${COMPREPLY[0]}"
        COMP_WORDS=(outpost node --conf) COMP_CWORD=2; _outpost outpost --conf node; echo "${COMPREPLY[@]}""#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script]).arg(binary());
    let done = finish(bash).await;
    assert_eq!(done.stdout, "shadow\n--config\n", "{}", done.stderr);
}

#[e2e]
async fn subcommands_have_manual_pages_with_flags_and_examples() {
    let folder = tempfile::tempdir().expect("a folder");
    let pages = folder.path().join("man1");
    let done = outpost(&["man", "--out", pages.to_str().expect("UTF-8")]).await;
    assert_eq!(done.code, Some(0), "{}", done.stderr);
    let read = |name| std::fs::read_to_string(pages.join(name)).expect("the page exists");
    assert_eq!(outpost(&["man"]).await.stdout, read("outpost.1"));
    let page = read("outpost-config-check.1");
    assert!(page.contains(r"\-\-set"), "{page}");
    assert!(page.contains(".SH EXAMPLES\n.nf\n  outpost config check"), "{page}");
}

#[e2e]
async fn the_comments_of_the_sample_configuration_show_the_defaults() {
    let sample = repository().join("deploy/outpost.toml");
    let shown = outpost(&["config", "show", "-c", sample.to_str().expect("UTF-8")]).await;
    let text = std::fs::read_to_string(sample).expect("the sample exists");
    for line in text.lines().filter(|line| line.contains(" = ")) {
        assert!(shown.stdout.contains(line.trim_start_matches("# ")), "{line}: {}", shown.stderr);
    }
}

#[e2e]
async fn only_limits_of_memory_depend_on_the_word_size() {
    let disk = outpost(&["config", "show", "--set", "limits.outbox_bytes_max=8000000000"]).await;
    assert!(disk.stdout.contains("outbox_bytes_max = 8000000000"), "{}", disk.stderr);

    let too_much = format!("limits.memory_bytes_max={}", 1_u64 << 50);
    let memory = outpost(&["config", "show", "--set", &too_much]).await;
    let largest = (usize::MAX as u64).min(1 << 44);
    assert_eq!(memory.code, Some(3));
    assert!(memory.stderr.contains(&format!("1048576 to {largest}")), "{}", memory.stderr);
}
