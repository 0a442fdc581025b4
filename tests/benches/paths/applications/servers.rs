//! nginx, Redis and PostgreSQL, and their own load generators.

use std::{
    env, fs,
    os::unix::fs::{chown, symlink},
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Process, remove_dir, run, until};

use crate::modes::{Ends, inside};

const POSTGRES: &str = "/usr/lib/postgresql/15/bin";
/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
const REDIS_REQUESTS: u64 = 60_000;
const FILES: [(&str, &str); 3] = [
    (
        "nginx.conf",
        "daemon off; master_process off; pid nginx.pid; events {}
        http { access_log off; sendfile on; tcp_nopush on; server { listen 8080; root .; } }",
    ),
    (
        "mix.lua",
        "request = function()
            local percent = math.random(100)
            return wrk.format(nil, percent <= 80 and '/2' or percent <= 95 and '/100' or '/2000')
        end",
    ),
    ("rows.sql", "SELECT * FROM pgbench_accounts LIMIT 5000;"),
];

#[derive(Clone, Copy, Debug)]
pub(super) enum Application {
    Nginx,
    Redis,
    PostgresRow,
    PostgresRows,
}

impl Application {
    pub(super) const ALL: [Self; 4] = [Self::Nginx, Self::Redis, Self::PostgresRow, Self::PostgresRows];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Redis => "Redis",
            Self::PostgresRow => "PostgreSQL, 1 row",
            Self::PostgresRows => "PostgreSQL, 5000 rows",
        }
    }
}

pub(super) struct Servers {
    ends: Ends,
    dir: PathBuf,
    processes: Vec<Process>,
}

impl Servers {
    pub(super) fn start(mode: &str, ends: Ends) -> Result<Self> {
        let mut this =
            Self { ends, dir: env::temp_dir().join(format!("ovb-{mode}-servers")), processes: Vec::new() };
        this.write_files()?;
        let as_nobody = format!("setpriv --reuid {NOBODY} {POSTGRES}");
        run(&mut this.server(&format!("{as_nobody}/initdb --no-sync --auth trust --username root data")))?;
        fs::write(this.dir.join("data/pg_hba.conf"), "host all all all trust")?;
        for line in [
            "nginx -p . -c nginx.conf -e stderr",
            "./redis-server --protected-mode no",
            &format!("{as_nobody}/postgres -D data -F -h * -k ."),
        ] {
            let process = Process::spawn(this.server(line).stdout(Stdio::null()).stderr(Stdio::null()))?;
            this.processes.push(process);
        }
        until("PostgreSQL responds", Duration::from_secs(20), || this.pgbench("--initialize"))?;
        Ok(this)
    }

    fn write_files(&self) -> Result<()> {
        remove_dir(&self.dir)?;
        fs::create_dir(&self.dir)?;
        chown(&self.dir, Some(NOBODY), None)?;
        for (name, text) in FILES {
            fs::write(self.dir.join(name), text)?;
        }
        for kilobytes in [2, 100, 2000] {
            fs::write(self.dir.join(kilobytes.to_string()), vec![b'.'; kilobytes * 1000])?;
        }
        // Debian's tools have the server under another name.
        Ok(symlink("/usr/bin/redis-check-rdb", self.dir.join("redis-server"))?)
    }

    fn server(&self, line: &str) -> Command {
        let mut command = inside(&self.ends.server);
        command.args(line.split(' ')).current_dir(&self.dir);
        command
    }

    fn client(&self, line: &str) -> Result<String> {
        run(inside(&self.ends.client).args(line.split(' ')).current_dir(&self.dir))
    }

    fn pgbench(&self, options: &str) -> Result<String> {
        self.client(&format!("{POSTGRES}/pgbench -h {} {options} postgres", self.ends.to))
    }

    /// Sends requests over 8 connections for about 2 s, and returns their number.
    pub(super) fn load(&self, application: Application) -> Result<u64> {
        let to = self.ends.to;
        let script = match application {
            Application::Nginx => {
                let output = self.client(&format!("wrk -t 1 -c 8 -d 2 -s mix.lua http://{to}:8080"))?;
                ensure!(!output.contains("Non-2xx") && !output.contains("errors"), "{output}");
                return number(&output, "requests in");
            }
            Application::Redis => {
                let output =
                    self.client(&format!("redis-benchmark -h {to} -c 8 -n {REDIS_REQUESTS} -t set -d 100"))?;
                return number(&output, "requests completed");
            }
            Application::PostgresRow => "--select-only",
            Application::PostgresRows => "--file rows.sql",
        };
        number(&self.pgbench(&format!("-n -c 8 -T 2 -M prepared {script}"))?, "actually processed")
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.processes.clear();
        let _left_in_tmp = remove_dir(&self.dir);
    }
}

/// The first number in the line with this text.
fn number(output: &str, text: &str) -> Result<u64> {
    let mut words = output.lines().filter(|line| line.contains(text)).flat_map(str::split_whitespace);
    words.find_map(|word| word.parse().ok()).with_context(|| format!("no {text:?} in:\n{output}"))
}
