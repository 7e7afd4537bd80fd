# shellcheck shell=bash
# The settings and functions that the scripts share. See docs/operate/migration-kubernetes.md.
set -euo pipefail
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
# For TLS and authentication, also export ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY and ETCDCTL_USER.
export ETCDCTL_ENDPOINTS=127.0.0.1:23790,127.0.0.1:23791,127.0.0.1:23792
# The clients' Service.
service=etcd
# The path of Latchkey's chart. Make it absolute if you have copied these scripts.
chart=deploy/helm/latchkey
release=(latchkey "$chart" --values values.yaml --set 'tokenSecret=latchkey-token,clusterState=existing')
servers=app.kubernetes.io/name=latchkey,app.kubernetes.io/instance=latchkey
restores=app.kubernetes.io/component=restore,app.kubernetes.io/instance=latchkey
# The patch that points the Service at Latchkey. If the Service has another port or a node port, put it here.
switch='[{"op": "replace", "path": "/spec/selector", "value": {"app.kubernetes.io/name": "latchkey", "app.kubernetes.io/instance": "latchkey"}},
    {"op": "replace", "path": "/spec/ports", "value": [{"name": "client", "port": 2379, "targetPort": "client"}]}]'

refuse() { echo "$*" >&2; exit 1; }
check_service() {
    ip=$(kubectl get service $service -o jsonpath='{.spec.clusterIP}')
    if [ "${ip:-None}" = None ]; then
        refuse "Service $service has no cluster IP, so cached DNS records could cost locks; move the clients to a Service with one, and name it in common.sh"
    fi
    ports='jsonpath={range .spec.ports[*]}{.port}:{.nodePort}{"\n"}{end}'
    before=$(kubectl get service $service -o "$ports")
    after=$(kubectl patch service $service --type json --patch "$switch" --dry-run=server -o "$ports")
    if grep -qvxF "$before" <<<"$after"; then
        refuse "the switch would change the port or node port of Service $service; put the current ones into the variable switch in common.sh"
    fi
}
check_pod() {
    hooks=$(kubectl get pod "$1" -o jsonpath='{.spec.containers[*].lifecycle.preStop}')
    if [ -n "$hooks" ]; then
        refuse "pod $1 has a preStop hook, which could remove the member; delete the hook from the pod template"
    fi
    volumes=$(kubectl get pod "$1" -o jsonpath="{.spec.volumes[*]['persistentVolumeClaim','hostPath']}")
    if [ -z "$volumes" ]; then
        refuse "pod $1 has no persistent volume, so a cancellation would start an empty etcd; move its data to a volume claim"
    fi
    probes=$(kubectl get pod "$1" -o jsonpath="{range .spec.containers[*]['livenessProbe','readinessProbe','startupProbe']}{.httpGet.path}{'\n'}{end}")
    while read -r path; do
        case $path in
        /health*exclude=CORRUPT* | /readyz*exclude=data_corruption*) ;;
        /health | /health\?* | /readyz | /readyz\?*)
            refuse "pod $1 probes $path, which fails while etcd is frozen; use /health?exclude=CORRUPT or /readyz?exclude=data_corruption"
        esac
    done <<<"$probes"
}
check_etcd() {
    check_service
    for i in 0 1 2; do check_pod etcd-$i; done
}
forward_ports() {
    for i in 0 1 2; do kubectl port-forward pod/etcd-$i 2379$i:2379 >/dev/null & done
    for _ in {1..10}; do etcdctl endpoint status && return; sleep 1; done
    return 1
}
require_unstarted() {
    secret=$(kubectl get secret latchkey-token --ignore-not-found -o name)
    if [ -n "$secret" ]; then refuse "$secret exists, so Latchkey may have started"; fi
}
install_unstarted() {
    require_unstarted
    helm install "${release[@]}" "$@"
    kubectl wait statefulset/latchkey --for 'jsonpath={.status.replicas}=3' --timeout 10m
    kubectl wait pod -l $servers --for 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=CreateContainerConfigError' --timeout 10m
}
start() {
    kubectl create secret generic latchkey-token --from-file token=cluster.token
    kubectl annotate pod -l $servers latchkey/start=now # makes the kubelets retry at once
}
uninstall() {
    helm uninstall latchkey --ignore-not-found --cascade foreground --wait
    kubectl delete job,serviceaccount,secret -l $restores --cascade=foreground
    kubectl delete pvc -l $servers
}
