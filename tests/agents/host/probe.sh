# Prints what a program can see of its environment, as KEY=VALUE lines.
status() { awk -v key="$1:" '$1 == key { $1 = ""; print substr($0, 2) }' /proc/self/status; }
works() { if (eval "$1") >/dev/null 2>&1; then echo yes; else echo no; fi; }

echo "id=$(id)"
echo "cwd=$(pwd)"
echo "umask=$(umask)"
echo "hostname=$(hostname)"
echo "processors=$(nproc)"
echo "nice=$(cut -d' ' -f19 /proc/self/stat)"
echo "is init=$(works '[ $$ = 1 ]')"
echo "oom_score_adj=$(cat /proc/self/oom_score_adj)"
echo "descriptors=$(ls /proc/self/fd | xargs)"
echo "terminal=$(works ': </dev/tty')"
echo "stdin=$(wc -c </dev/stdin)"
echo "stdout=reopened" >/dev/stdout
true >/dev/stderr && echo "stderr=reopened"
for dir in . ~ /tmp /dev/shm /etc; do echo "writes $dir=$(works "touch $dir/probe")"; done
for key in Groups SigBlk CapEff CapBnd NoNewPrivs; do echo "$key=$(status $key)"; done
# The C library reserves signals 32 and 33, and its posix_spawn leaves them ignored.
echo "SigIgn=$((0x$(status SigIgn) & ~0x180000000))"
awk -F'  +' 'NR > 1 { print $1 "=" $2 " " $3 }' /proc/self/limits
# The shell that starts the runner sets SHLVL.
env | grep -v -e ^QUORATE_ -e ^SHLVL= | sed 's/^/$/'
echo "long line=$(head -c 100000 /dev/zero | tr '\0' x)"
