//! Changes to the source of the e2e tests. They remove preconditions; no assertion changes.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

use self::Change::{DeleteBlock, DeleteLine, Replace};

/// A change to the first line that contains `line`, from the first line that contains `after`.
#[derive(Debug)]
pub(super) struct Patch {
    file: &'static str,
    after: &'static str,
    line: &'static str,
    change: Change,
}

#[derive(Debug)]
enum Change {
    /// Replaces the matched text.
    Replace(&'static str),
    DeleteLine,
    /// Deletes the line and the block that it opens.
    DeleteBlock,
}

const NETWORKING: &str = "network/networking.go";
const SERVICE: &str = "network/service.go";
const NEEDS_CLOUD: &str = "SkipUnlessProviderIs";

pub(super) const ALL: [Patch; 7] = [
    // Service accounts have had no secret since Kubernetes 1.24.
    Patch {
        file: "framework/util.go",
        after: "func serviceAccountHasSecrets",
        line: "> 0",
        change: Replace(">= 0"),
    },
    // The group "Networking" requests a page from the internet before each test.
    Patch { file: NETWORKING, after: "SIGDescribe(\"Networking\"", line: "BeforeEach", change: DeleteBlock },
    Patch { file: NETWORKING, after: "import (", line: "\"net/http\"", change: DeleteLine },
    // Upstream skips this test because it fails with kube-proxy.
    Patch {
        file: NETWORKING,
        after: "It(\"should function for pod-Service(hostNetwork): udp",
        line: "Skipf",
        change: DeleteLine,
    },
    // The lab has a load balancer.
    Patch { file: SERVICE, after: "change the type and ports", line: NEEDS_CLOUD, change: DeleteLine },
    Patch { file: SERVICE, after: "loadbalancer source ranges", line: NEEDS_CLOUD, change: DeleteLine },
    Patch { file: SERVICE, after: "SIGDescribe(\"ESIPP", line: NEEDS_CLOUD, change: DeleteLine },
];

/// Applies all patches to the files below `dir`.
pub(super) fn apply(dir: &Path) -> Result<()> {
    for patch in &ALL {
        let path = dir.join(patch.file);
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let patched = patch.applied(&text).with_context(|| {
            format!("{patch:?} does not apply to Debian's source; update it in {}", file!())
        })?;
        fs::write(path, patched)?;
    }
    Ok(())
}

impl Patch {
    fn applied(&self, text: &str) -> Option<String> {
        let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
        let after = lines.iter().position(|line| line.contains(self.after))?;
        let first = after + lines[after..].iter().position(|line| line.contains(self.line))?;
        let (count, replacement) = match self.change {
            Replace(new) => (1, lines[first].replace(self.line, new)),
            DeleteLine => (1, String::new()),
            DeleteBlock => {
                let indent = lines[first].strip_suffix(lines[first].trim_start())?;
                let end = format!("{indent}}}");
                (lines[first..].iter().position(|line| line.starts_with(&end))? + 1, String::new())
            }
        };
        lines.splice(first..first + count, [replacement.as_str()]);
        Some(lines.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a(1)\nmark\n\ta(2, {\n\t\tb {\n\t\t}\n\t})\na(3)\n";

    fn applied(after: &'static str, line: &'static str, change: Change) -> Option<String> {
        Patch { file: "", after, line, change }.applied(TEXT)
    }

    #[test]
    fn only_the_first_match_after_the_anchor_changes() {
        assert_eq!(applied("mark", "a(", Replace("c(")), Some(TEXT.replace("a(2", "c(2")));
        assert_eq!(applied("mark", "a(", DeleteLine), Some(TEXT.replace("\ta(2, {\n", "")));
        assert_eq!(applied("mark", "a(", DeleteBlock).as_deref(), Some("a(1)\nmark\na(3)\n"));
    }

    #[test]
    fn a_patch_without_a_match_does_not_apply() {
        assert_eq!(applied("other", "a(", DeleteLine), None);
        assert_eq!(applied("mark", "a(1)", DeleteLine), None);
    }
}
