# shellcheck shell=bash
conda dotnet=10.0
# The SDK's template responds with "Hello World!". It needs no packages, so its source is this directory.
dotnet=(env DOTNET_CLI_HOME="$PWD" DOTNET_CLI_TELEMETRY_OPTOUT=1 DOTNET_NOLOGO=1 DOTNET_GENERATE_ASPNET_CERTIFICATE=false
    DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE=true DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1
    DOTNET_SYSTEM_GLOBALIZATION_PREDEFINED_CULTURES_ONLY=false root/lib/dotnet/dotnet)
"${dotnet[@]}" new web --output hello --force --no-restore --no-update-check
"${dotnet[@]}" publish hello --output root/hello --source "$PWD/hello" --disable-build-servers -p:NuGetAudit=false
