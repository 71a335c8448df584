shown keys_file >outpost.toml
echo 'free_bytes_min = 0' >>outpost.toml
seq 1000 >pump-1.0.img
seq 2000 >pump-2.0.img
before 'rollout start'
KEY=$(outpost device add pump-1 --key-only)
pump() { curl -fsS -H "Authorization: TargetToken $KEY" "http://127.0.0.1:18080/DEFAULT/controller/v1/pump-1$1" "${@:2}"; }
pump /configData -X PUT -d '{"data": {"model": "P3", "version": "1.0"}}'
run 'rollout start' 'pump-os-2-0 \(pump-os@2.0\): running'
run 'rollout status' 'is open: 1 had no offer yet'
run pause 'Paused by an operator'
run resume running
ACTION=$(pump '' | grep -oE '/deploymentBase/[0-9]+')
pump "$ACTION/feedback" -d '{"status": {"execution": "proceeding"}}'
pump "$ACTION/feedback" -d '{"status": {"execution": "closed", "result": {"finished": "failure"}, "details": ["no room"]}}'
run '--devices failed' 'pump-1 .* no room'
run undo 'undo-pump-os-2-0 \(pump-os@1.0\)'
run 'rollout ls' 'pump-os@2.0 +canceled'
