# The providers' APIs, as `create NODE MACHINE FILE` and `isolate NODE ADDRESS EPOCH`. The lab carries out what it finds in `orders`.
set -eu
cd @LAB@
[ ! -e "down-$2" ] || { echo "the provider does not answer"; exit 1; }
case $1 in
    create) cp "$4" partial && mv partial "orders/create $2 $3" ;;
    isolate) touch "orders/isolate $2 $3" ;;
esac
